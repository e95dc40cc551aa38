import uuid

from django.contrib.postgres.fields import ArrayField
from django.db import migrations, models


def key():
    return 'id', models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name='ID')


def add_product(apps, _):
    apps.get_model('shop', 'Product').objects.create(name='Lamp', price=20, stock=3)


class Migration(migrations.Migration):
    initial = True
    dependencies = [('auth', '0012_alter_user_first_name_max_length')]
    operations = [
        migrations.CreateModel('Tag', [key(), ('name', models.SlugField(unique=True))]),
        migrations.CreateModel('Product', [
            key(),
            ('name', models.CharField(max_length=50)),
            ('price', models.IntegerField()),
            ('stock', models.PositiveIntegerField(default=0)),
            ('sizes', ArrayField(models.IntegerField(), default=list)),
            ('tags', models.ManyToManyField('shop.Tag', related_name='products')),
        ]),
        migrations.CreateModel('Order', [
            ('id', models.UUIDField(primary_key=True, default=uuid.uuid4, serialize=False)),
            ('customer', models.ForeignKey('auth.User', models.PROTECT, related_name='orders')),
            ('address', models.GenericIPAddressField(null=True)),
            ('placed', models.DateTimeField(auto_now_add=True)),
        ]),
        migrations.CreateModel('Line', [
            key(),
            ('order', models.ForeignKey('shop.Order', models.CASCADE, related_name='lines')),
            ('product', models.ForeignKey('shop.Product', models.PROTECT)),
            ('quantity', models.IntegerField()),
        ], options={'unique_together': {('order', 'product')}}),
        migrations.RunPython(add_product, migrations.RunPython.noop),
    ]
